"""The client: connections, and the calls that deploy, send, read and export."""
