# Three nodes behind HAProxy, with Prometheus and Grafana, on one machine. See docs/operations/containers.md.
# Ports are published on loopback only.
name: skein

x-skein: &skein
  image: skein:0.3.0
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *skein
  command: [server]
  restart: on-failure
  stop_grace_period: 30s
  mem_limit: 1g
  depends_on:
    prepare: { condition: service_completed_successfully }

x-node-environment: &node-environment
  BOOTSTRAP_NODES: "3"
  SKEIN_CONFIG: /etc/skein/skein.toml
  # HAProxy and Prometheus reach this unencrypted port over the internal network. It is not published.
  SKEIN_ADMIN_LISTEN: 0.0.0.0:7404
  SKEIN_TLS__ALLOW_PLAIN_TCP_ON_PUBLIC_ADDRESSES: "true"
  SKEIN_ABUSE__PROXY_PROTOCOL_FROM: 172.28.74.10

services:
  # Creates the keys, certificates and configuration files, once.
  prepare:
    <<: *skein
    build:
      context: ../../..
      dockerfile: tools/deploy/docker/Dockerfile
      args: [SKEIN_COMMIT]
    entrypoint: [sh, -c]
    command:
      - test -d files || skein config prepare --out files --hosts node-1,node-2,node-3 --public-host localhost
    volumes: ["configuration:/var/lib/skein"]

  # A media file is stored on one node, so each node's HTTP port is also published by itself.
  node-1:
    <<: *node
    environment: { <<: *node-environment, NODE: "1", SKEIN_MEDIA__URL: "https://localhost:7411" }
    ports: ["127.0.0.1:7411:7401"]
    volumes:
      - data-1:/var/lib/skein
      - { type: volume, source: configuration, target: /etc/skein, read_only: true, volume: { subpath: files/node-1 } }
  node-2:
    <<: *node
    environment: { <<: *node-environment, NODE: "2", SKEIN_MEDIA__URL: "https://localhost:7421" }
    ports: ["127.0.0.1:7421:7401"]
    volumes:
      - data-2:/var/lib/skein
      - { type: volume, source: configuration, target: /etc/skein, read_only: true, volume: { subpath: files/node-2 } }
  node-3:
    <<: *node
    environment: { <<: *node-environment, NODE: "3", SKEIN_MEDIA__URL: "https://localhost:7431" }
    ports: ["127.0.0.1:7431:7401"]
    volumes:
      - data-3:/var/lib/skein
      - { type: volume, source: configuration, target: /etc/skein, read_only: true, volume: { subpath: files/node-3 } }

  haproxy:
    image: haproxy:3.0
    command: [haproxy, -db, -f, /usr/local/etc/haproxy/haproxy.cfg]
    restart: on-failure
    depends_on: [node-1, node-2, node-3]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    networks:
      default: { ipv4_address: 172.28.74.10 }
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: on-failure
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - metrics:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: on-failure
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-data-source.yml:/etc/grafana/provisioning/datasources/skein.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/skein.yml:ro
      - ../grafana:/etc/grafana/dashboards:ro

networks:
  default:
    ipam:
      # HAProxy's address is outside the range that Docker assigns from.
      config: [{ subnet: 172.28.74.0/24, ip_range: 172.28.74.128/25 }]

volumes:
  configuration:
  data-1:
  data-2:
  data-3:
  metrics:
