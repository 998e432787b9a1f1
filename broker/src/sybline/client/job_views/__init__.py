"""Lists, counts and changes the jobs of a queue, for the clients, the command line and the console."""
