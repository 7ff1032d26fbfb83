# Alert rules for Prometheus: rule_files: [ /etc/prometheus/srpnode-alerts.yml ]
groups:
  - name: srpnode
    rules:
      - alert: SrpnodeDown
        expr: up{job="srpnode"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: srpnode on {{ $labels.instance }} does not answer
          description: "systemctl status srpnode; journalctl -u srpnode"
      - alert: SrpnodeHearsNothing
        expr: sum by (instance, identity) (rate(srpnode_received_total[15m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: identity {{ $labels.identity }} on {{ $labels.instance }} has received nothing for 15 minutes
          description: "a firewall, or the advertised address is wrong: srpnode doctor"
      - alert: SrpnodeKernelDrops
        expr: increase(srpnode_udp_total{event="in_kernel_drops_now"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: the kernel drops datagrams for identity {{ $labels.identity }} on {{ $labels.instance }}
          description: "the receive buffer is full: raise net.core.rmem_max and restart srpnode"
      - alert: SrpnodeRateLimited
        expr: sum by (instance, identity, reason) (rate(srpnode_dropped_total{reason=~"rate_.*|bandwidth|queue_full"}[10m])) > 10
        for: 10m
        labels: {severity: info}
        annotations:
          summary: identity {{ $labels.identity }} refuses packets ({{ $labels.reason }})
          description: "somebody sends too much, or the limits in /etc/srpnode.toml are too tight: srpnode top"
      - alert: SrpnodeSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(srpnode_handling_seconds_bucket[10m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: batches on {{ $labels.instance }} take more than 50 ms
          description: "the processor is too slow or shared: srpnode status, vmstat 1"
