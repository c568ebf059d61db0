"""Creates, copies and enlarges guests' volumes, and checks this node's storages."""
