# Alerts for clusterd. Severity `critical` is worth waking somebody up, `warning` can wait until the morning.
# The scrape configuration that they need is in docs/how-to/monitor-a-cluster.md: job "clusterd", with the label `cluster`.
groups:
  - name: clusterd
    rules:
      - alert: ClusterdNoQuorum
        expr: max by (cluster) (clusterd_quorate) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no quorum on any reachable node"
          description: >-
            Run `clusterctl status` on any node. It names the missing nodes. Bring one of them back. Only if you are
            sure that they are powered off, run `clusterctl expected` to continue without them. If they are permanently
            lost, run `clusterctl recover`.

      - alert: ClusterdNodeCutOff
        expr: clusterd_quorate == 0 and on (cluster) max by (cluster) (clusterd_quorate) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is cut off from cluster {{ $labels.cluster }} and has no quorum"
          description: >-
            The other nodes continue without this node. To check its network, run `clusterctl link list` and
            `clusterctl doctor` on {{ $labels.instance }}.

      - alert: ClusterdFilesReadOnly
        expr: clusterd_store_writable == 0 and clusterd_quorate == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Files in /etc/pve cannot be changed on {{ $labels.instance }}, although it has quorum"
          description: >-
            Run `clusterctl status` on {{ $labels.instance }}. It prints the reason, often a full or damaged disk.

      - alert: ClusterdNodeOffline
        expr: max by (cluster, node) (clusterd_node_online) == 0 unless on (cluster, node) clusterd_node_sleeping == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is offline in cluster {{ $labels.cluster }}"
          description: >-
            If the node was not shut down on purpose, check its power and console. If the host is up, run
            `clusterctl start` and `clusterctl doctor` on it.

      - alert: ClusterdNoSpareVote
        expr: >-
          max by (cluster) (clusterd_votes{type="total"} == ignoring (type) clusterd_votes{type="quorum"}
          < ignoring (type) clusterd_votes{type="expected"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Cluster {{ $labels.cluster }} will lose quorum with the next failure"
          description: >-
            The cluster has exactly the votes that it needs. Bring a missing node or the arbiter back:
            `clusterctl status` shows which are missing. Until then, do not restart any other node.

      - alert: ClusterdNoMetrics
        expr: >-
          up{job="clusterd"} == 0 unless on (cluster, instance)
          label_replace(max by (cluster, node) (clusterd_node_online) == 0, "instance", "$1", "node", "(.*)")
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sends no metrics"
          description: >-
            No other node reports this node as offline. On the node, check that the services are running:
            `systemctl status clusterd clusterd-web`. If they are, see the Targets page in Prometheus: the API token
            may have expired, or a firewall may be blocking TCP port 8006.

      - alert: ClusterdArbiterLost
        expr: clusterd_qdevice_connected == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no connection to the arbiter"
          description: >-
            If a node fails now, the arbiter's vote will be missing. Run `clusterctl arbiter status` to see the
            reason. Check the service `clusterd-qnetd` on the arbiter's host.

      - alert: ClusterdLinkDown
        expr: >-
          count by (cluster, link) (clusterd_link_up == 0
          and on (cluster, instance, peer) max by (cluster, instance, peer) (clusterd_link_up) == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Link {{ $labels.link }} of cluster {{ $labels.cluster }} is down between some nodes"
          description: >-
            The nodes use another link, so nothing has stopped, but redundancy is reduced. Run
            `clusterctl link list`, then check the cables, switches and firewalls of this network.

      - alert: ClusterdLinkSlow
        expr: >-
          max by (cluster, link) (clusterd_link_latency_seconds)
          > on (cluster) group_left min by (cluster) (clusterd_token_timeout_seconds) / 4
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Link {{ $labels.link }} of cluster {{ $labels.cluster }} has a latency of {{ $value | humanizeDuration }}"
          description: >-
            That is more than a quarter of the token timeout; a LAN stays below 5 ms. Backups or storage traffic may
            be saturating this network. Run `clusterctl link check`, then give another link a higher priority or move
            that traffic to another network.

      - alert: ClusterdPacketsLost
        expr: max by (cluster, link) (clusterd_link_loss_ratio) > 0.02
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Link {{ $labels.link }} of cluster {{ $labels.cluster }} has {{ $value | humanizePercentage }} packet loss"
          description: >-
            Run `clusterctl link check` to see which paths lose packets. Check the cable and port of the node that
            these paths have in common.

      - alert: ClusterdRestarts
        expr: resets(clusterd_uptime_seconds[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "clusterd on {{ $labels.instance }} has restarted {{ $value }} times within an hour"
          description: >-
            Run `journalctl -u clusterd` on {{ $labels.instance }}. The last line before each restart has the reason.

      - alert: ClusterdCertificateExpires
        expr: clusterd_certificate_end_seconds - time() < 30 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            It should have been renewed automatically. Run `clusterctl updatecerts` on {{ $labels.instance }}.

      - alert: ClusterdProblem
        expr: max by (cluster, check) (clusterd_problems{check!~"quorum|links|arbiter|certificates"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has a problem: {{ $labels.check }}"
          description: >-
            Run `clusterctl status` on any node. It prints the problem and its fix.
