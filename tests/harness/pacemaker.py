"""Runs Debian's Pacemaker on simulated hosts (tests/harness/hosts.py). Its fence device only writes down its orders.

The fence device exists on these hosts alone. It never touches a machine, and no watchdog is used.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.harness.hosts import NamespaceHost
from tests.harness.waiting import wait_until

needs_pacemaker = pytest.mark.needs("root", "pacemakerd", "crm_mon", "pcs", "crm")
_AGENT = """#!/bin/sh
action=reboot node=
while read -r line; do
    case $line in
    action=*) action=${line#*=} ;;
    nodename=* | port=* | plug=*) node=${line#*=} ;;
    esac
done
case $action in
metadata)
    cat <<'END'
<?xml version="1.0" ?>
<resource-agent name="fence_recorder" shortdesc="Writes down its orders">
<longdesc>Writes down its orders</longdesc>
<parameters><parameter name="port" unique="0" required="0"><content type="string"/></parameter></parameters>
<actions><action name="on"/><action name="off"/><action name="reboot"/><action name="monitor"/><action name="list"/>
<action name="metadata"/></actions>
</resource-agent>
END
    ;;
off | reboot) echo "$node" >>@ORDERS@ ;;
esac
exit 0
"""
# crmsh asks systemd first, which these hosts do not have.
_SYSTEMCTL = """#!/bin/sh
[ "$1" = is-active ] && echo active && exit 0
exec /usr/bin/systemctl "$@"
"""
_CIB = """<cib crm_feature_set="3.0.14" validate-with="pacemaker-3.0" admin_epoch="1" epoch="1" num_updates="0">
<configuration>
<crm_config><cluster_property_set id="options">
<nvpair id="stonith" name="stonith-enabled" value="true"/>
<nvpair id="deadtime" name="dc-deadtime" value="5s"/>
</cluster_property_set></crm_config>
<nodes/>
<resources>
<primitive id="recorder" class="stonith" type="fence_recorder"><instance_attributes id="recorder-attributes">
<nvpair id="recorder-hosts" name="pcmk_host_list" value="@HOSTS@"/>
</instance_attributes></primitive>
<primitive id="service" class="ocf" provider="pacemaker" type="Dummy"/>
</resources>
<constraints/>
</configuration>
<status/>
</cib>
"""


class Pacemaker:
    """Pacemaker on all hosts of a cluster. It runs a resource named `service` on one of them.

    place: a directory that all hosts share.
    """

    def __init__(self, place: Path, hosts: Sequence[NamespaceHost]) -> None:
        self.hosts = list(hosts)
        self._orders = place / "fenced"
        self._orders.touch()
        for host in hosts:
            cib = _CIB.replace("@HOSTS@", " ".join(one.name for one in hosts))
            host.run("sh", "-c", "umask 077; cat >/var/lib/pacemaker/cib/cib.xml", stdin=cib)
            host.run("chown", "hacluster:haclient", "/var/lib/pacemaker/cib/cib.xml")

    def start(self, *hosts: NamespaceHost) -> None:
        """Start pacemakerd on these hosts, or on all, as its unit does."""
        for host in hosts or self.hosts:
            layers = host.place / "sbin"
            (layers / "upper").mkdir(parents=True, exist_ok=True)
            (layers / "work").mkdir(exist_ok=True)
            options = f"lowerdir=/usr/sbin,upperdir={layers}/upper,workdir={layers}/work"
            host.run("mount", "-t", "overlay", "-o", options, "overlay", "/usr/sbin")
            agent = _AGENT.replace("@ORDERS@", str(self._orders))
            for name, script in {"fence_recorder": agent, "systemctl": _SYSTEMCTL}.items():
                host.run("sh", "-c", f"cat >/usr/sbin/{name}; chmod 755 /usr/sbin/{name}", stdin=script)
            host.run_line("setsid pacemakerd >/var/log/pacemakerd.out 2>&1 </dev/null &")

    @property
    def fenced(self) -> list[str]:
        """The names of the nodes that Pacemaker has ordered to restart, in this order."""
        return self._orders.read_text().split()

    def losses(self) -> list[str]:
        """Return the lines in which Pacemaker has logged that a node or the quorum is lost."""
        logs = [host.run("cat", "/var/log/pacemaker/pacemaker.log").stdout for host in self.hosts if host.pid]
        return [
            line for log in logs for line in log.splitlines() if " state is now lost" in line or "Quorum lost" in line
        ]

    def state(self, host: NamespaceHost) -> ElementTree.Element | None:
        """Return the output of crm_mon on a host, or None while Pacemaker does not answer there."""
        try:
            done = host.run("crm_mon", "-1", "--output-as=xml", check=False, timeout=20)
        except subprocess.TimeoutExpired:
            return None
        return ElementTree.fromstring(done.stdout) if done.returncode == 0 else None

    def online(self, host: NamespaceHost) -> list[str]:
        """Return the names of the nodes that a host considers to be online and clean."""
        state = self.state(host)
        rows = state.findall("./nodes/node") if state is not None else []
        return sorted(
            row.attrib["name"] for row in rows if row.get("online") == "true" and row.get("unclean") == "false"
        )

    def location(self, host: NamespaceHost) -> list[str]:
        """Return the names of the nodes where `service` runs, as a host sees it."""
        state = self.state(host)
        rows = state.findall("./resources/resource[@id='service']/node") if state is not None else []
        return [row.attrib["name"] for row in rows]

    def wait_settled(self, *hosts: NamespaceHost, seconds: float = 120) -> None:
        """Wait until exactly these hosts, or all, are online, and one of them runs the resource."""
        names = sorted(host.name for host in hosts or self.hosts)

        def settled(host: NamespaceHost) -> bool:
            places = self.location(host)
            return len(places) == 1 and places[0] in names and self.online(host) == names

        for host in hosts or self.hosts:
            wait_until(lambda host=host: settled(host), timeout=seconds)
