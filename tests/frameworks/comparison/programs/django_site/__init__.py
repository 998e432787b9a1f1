"""A Django project. billiard cannot spawn processes for one that is a namespace package."""
