"""Strict, bounded readers for the JSON and YAML that users write. Only `yaml_reader` needs a third-party package."""
