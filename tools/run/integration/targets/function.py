"""A function for Google's functions-framework. It prints each event, or raises an exception."""

import json

import functions_framework


@functions_framework.cloud_event
def receive(event):
    if event.data == {"raise": True}:
        raise RuntimeError("no luck")
    print("event", json.dumps([event["id"], event["type"], event.data]), flush=True)
