"""Lists the hand-written dialogs. Each is served at the URL /change/NAME; see also plain.py."""

from __future__ import annotations

from typing import Final

from clusterd.web.dialogs import files, network, nodes, options, quorum
from clusterd.web.dialogs.dialog import Build

DIALOGS: Final[dict[str, Build]] = {
    "add-user": options.add_user,
    "certificates": options.renew_certificates,
    "create-token": options.create_token,
    "password": options.set_password,
    "remove-token": options.remove_token,
    "remove-user": options.remove_user,
    "reset-setting": options.reset_setting,
    "reset-totp": options.reset_totp,
    "rotate-key": options.rotate_key,
    "setting": options.change_setting,
    "user-password": options.change_password,
    "add-link": network.add,
    "address": nodes.set_address,
    "arbiter": quorum.set_up_arbiter,
    "change-link": network.change,
    "expected": quorum.lower_expected,
    "node-maintenance": nodes.maintain,
    "remove-arbiter": quorum.remove_arbiter,
    "remove-link": network.remove,
    "remove-node": nodes.remove,
    "rename-cluster": nodes.rename_cluster,
    "rename-node": nodes.rename,
    "undo": network.undo,
    "votes": nodes.set_votes,
    "make-directory": files.make_directory,
    "move-file": files.move,
    "delete-file": files.delete,
    "restore-file": files.restore,
}
