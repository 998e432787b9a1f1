"""What release 0.9.0 does where state version 10 has another rule."""
