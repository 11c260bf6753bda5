# Prometheus for a fixed list of nodes. List every node: each reports only itself.
#   prometheus --config.file=prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: pynori  # the rules and the dashboard expect this name
    static_configs:
      - targets: ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"]
        labels:
          cluster: main
    # An unsecured node on this machine needs: --allowed-users prometheus
    # A secured node needs a certificate with the clearance of an operator:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/pynori/authority.crt
    #   cert_file: /etc/prometheus/pynori/operator.pem
    #   key_file: /etc/prometheus/pynori/operator.pem
