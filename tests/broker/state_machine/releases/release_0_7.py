"""What release 0.7.0 does where state version 8 has another rule."""
