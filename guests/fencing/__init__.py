"""Stops HA guests on a node without quorum, before other nodes restart them."""
