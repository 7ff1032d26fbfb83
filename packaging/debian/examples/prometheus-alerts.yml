# Alert rules for Prometheus: rule_files: [ /etc/prometheus/srpnode-alerts.yml ]
groups:
  - name: srpnode
    rules:
      - alert: SrpnodeDown
        expr: up{job="srpnode"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: srpnode on {{ $labels.instance }} is down
          description: "systemctl status srpnode; journalctl -u srpnode"
      - alert: SrpnodeNotServing
        expr: srpnode_condition{severity="critical"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: srpnode on {{ $labels.instance }} is not serving clients ({{ $labels.condition }})
          description: "srpnode status shows the cause and the remedy"
      # systemd restarts a crashed process too quickly for the alerts above.
      - alert: SrpnodeRestarts
        expr: resets(srpnode_process_uptime_seconds[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: the process {{ $labels.process }} on {{ $labels.instance }} restarts repeatedly
          description: "journalctl -u 'srpnode*' shows why, with a report of each crash"
      # cache_full lasts for days after its remedy, so the next alert looks at the evictions.
      - alert: SrpnodeDegraded
        expr: srpnode_condition{severity="warning", condition!="cache_full"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: srpnode on {{ $labels.instance }} needs attention ({{ $labels.condition }})
          description: "srpnode status shows the cause and the remedy"
      - alert: SrpnodeArchiveFull
        expr: |
          srpnode_condition{condition="cache_full"} > 0
          and on (instance) increase(srpnode_archive_events_total{event="evicted"}[1h]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: srpnode on {{ $labels.instance }} evicts events long before their retention ends
          description: "srpnode status names the largest room; give it a ttl, or raise cache.disk_bytes"
      # Packet counters would not do: the identities of a node ping each other.
      # The counters notice clients that come and go between two scrapes. Clients of join() may use
      # history alone, which excuses an identity unless peers reach another one.
      - alert: SrpnodeHearsNothing
        expr: |
          max_over_time(srpnode_connected_peers[15m]) == 0
          unless on (instance, identity)
            increase(srpnode_events_total{event="connections"}[15m]) > 0
          unless on (instance) (
            increase(srpnode_history_sent_bytes_total[15m]) > 0
            unless on (instance) max_over_time(srpnode_connected_peers[15m]) > 0
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: identity {{ $labels.identity }} on {{ $labels.instance }} has had no client for 15 minutes
          description: "a firewall may block it, the advertised address may be wrong, or the reverse proxy may be down: srpnode doctor"
      - alert: SrpnodeHistoryDown
        expr: srpnode_history_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: history on {{ $labels.instance }} stores no events
          description: "srpnode status shows the cause"
      - alert: SrpnodeHistoryRefuses
        expr: increase(srpnode_history_events_total{event=~".*_full"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: history on {{ $labels.instance }} refuses events ({{ $labels.event }})
          description: "srpnode status names the limit and its remedy"
      - alert: SrpnodeKernelDrops
        expr: increase(srpnode_receive_overruns_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: the kernel drops datagrams for identity {{ $labels.identity }} on {{ $labels.instance }}
          description: "the receive buffer is full: unless this is a flood of garbage, raise net.core.rmem_max and restart srpnode"
      - alert: SrpnodeRateLimited
        expr: sum by (instance, identity, reason) (rate(srpnode_packets_dropped_total{reason=~"rate_.*|bandwidth|queue_full"}[10m])) > 10
        for: 10m
        labels: {severity: info}
        annotations:
          summary: identity {{ $labels.identity }} refuses packets ({{ $labels.reason }})
          description: "a source sends too much, or the limits in /etc/srpnode.toml are too tight: srpnode top"
      - alert: SrpnodeSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(srpnode_handling_seconds_bucket[10m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: batches on {{ $labels.instance }} take more than 50 ms
          description: "the processor is too slow or shared: srpnode status, vmstat 1"
