"""Django finds the commands of an application here."""
