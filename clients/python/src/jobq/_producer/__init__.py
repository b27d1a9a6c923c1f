"""Job definitions, enqueueing and the client API. Nothing here imports the worker."""
