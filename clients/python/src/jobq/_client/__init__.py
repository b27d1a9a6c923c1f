"""What an application calls: job definitions, enqueueing and the management functions."""
