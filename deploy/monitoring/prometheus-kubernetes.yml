# Prometheus in Kubernetes. It scrapes the port "health" of each pod with the label app.kubernetes.io/name=pynori.
# That port is the node's Health.Url, which serves /metrics if Health.Details is true.
# The service account of Prometheus must be allowed to get, list and watch pods.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: pynori  # the rules and the dashboard expect this name
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
        regex: pynori
        action: keep
      - source_labels: [__meta_kubernetes_pod_container_port_name]
        regex: health
        action: keep
      # The name of a StatefulSet's pod outlasts its address.
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
      - source_labels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_controller_name]
        separator: /
        target_label: cluster
