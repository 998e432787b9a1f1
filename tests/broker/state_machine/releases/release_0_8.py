"""What release 0.8.0 does where state version 9 has another rule."""
