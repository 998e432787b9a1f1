"""What release 0.10.0 does where state version 11 has another rule."""
