"""The worker. Programs that only enqueue jobs never load this package."""
