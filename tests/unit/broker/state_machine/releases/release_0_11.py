"""What release 0.11.0 does where state version 12 has another rule."""
