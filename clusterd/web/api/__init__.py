"""The HTTP API for programs, documented in docs/reference/http-api.md."""
