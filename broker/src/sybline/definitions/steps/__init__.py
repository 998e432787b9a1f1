"""Orders the changes of a virtual host as single calls that lose no message, for when no batch can take them."""
