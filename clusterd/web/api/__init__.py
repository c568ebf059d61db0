"""The HTTP API for programs. docs/reference/http-api.md describes it for their authors."""
