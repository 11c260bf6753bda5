# Three nodes without TLS, for development: docker compose --file deploy/compose.yaml up
name: pynori

x-environment: &environment
  PYNORI_UNSECURED_ACCESS_ALLOWED: PrivateNetwork
  PYNORI_SEED_NODES: db1:8080,db2:8080,db3:8080
  PYNORI_RPC_ADDR: 0.0.0.0:6000

x-node: &node
  image: pynori
  build: {context: .., dockerfile: deploy/Dockerfile}
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 30s

services:
  db1:
    <<: *node
    environment:
      <<: *environment
      PYNORI_NODE_ID: db1
      PYNORI_PUBLIC_URL: http://db1:8080
      PYNORI_PUBLIC_RPC_ADDR: db1:6000
    volumes: [db1:/data]
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:6000:6000"]
  db2:
    <<: *node
    environment:
      <<: *environment
      PYNORI_NODE_ID: db2
      PYNORI_PUBLIC_URL: http://db2:8080
      PYNORI_PUBLIC_RPC_ADDR: db2:6000
    volumes: [db2:/data]
  db3:
    <<: *node
    environment:
      <<: *environment
      PYNORI_NODE_ID: db3
      PYNORI_PUBLIC_URL: http://db3:8080
      PYNORI_PUBLIC_RPC_ADDR: db3:6000
    volumes: [db3:/data]

volumes:
  db1:
  db2:
  db3:
