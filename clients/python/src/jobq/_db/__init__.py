"""Database access: connections, driver adapters and shared queries."""
