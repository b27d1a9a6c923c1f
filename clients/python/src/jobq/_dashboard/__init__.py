"""Serves the dashboard from inside an application."""
