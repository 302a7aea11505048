# Three nodes behind HAProxy, with an S3 store, Prometheus and Grafana, on one machine.
# See docs/operations/containers.md. Ports are published on loopback only.
name: skein

x-skein: &skein
  image: skein:0.5.0
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  # A backup to S3 stages its files here.
  tmpfs: [/tmp]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *skein
  command: [server]
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 1g
  depends_on:
    prepare: { condition: service_completed_successfully }
    s3: { condition: service_started }

x-node-environment: &node-environment
  BOOTSTRAP_NODES: "3"
  SKEIN_CONFIG: /etc/skein/skein.toml
  # HAProxy and Prometheus reach this unencrypted port over the internal network. It is not published.
  SKEIN_METRICS_LISTEN: 0.0.0.0:7405
  # A node that stops keeps serving until HAProxy's checks have noticed.
  SKEIN_DRAIN_DELAY: 3s
  # The addresses of HAProxy and nginx, which name the clients.
  SKEIN_ABUSE__PROXY_PROTOCOL_FROM: 172.28.74.10
  SKEIN_ABUSE__HTTP_PROXY_PROTOCOL_FROM: 172.28.74.10
  SKEIN_ABUSE__FORWARDED_FOR_FROM: 172.28.74.11
  # These are unset, unless calls.env or the shell sets them.
  SKEIN_CALLS__TURN_URLS:
  SKEIN_CALLS__TURN_SECRET_FILE:
  SKEIN_CALLS__RELAY_ONLY:

services:
  # Creates the keys, certificates and configuration files, once.
  prepare:
    <<: *skein
    build:
      context: ../../..
      dockerfile: tools/deploy/docker/Dockerfile
      args: [SKEIN_COMMIT]
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077 && mkdir -p s3 turn
        test -s s3/secret || head -c 24 /dev/urandom | base64 >s3/secret
        test -s turn/secret || head -c 24 /dev/urandom | base64 >turn/secret
        test -d files || skein config prepare --out files --hosts node-1,node-2,node-3 --public-host localhost \
          --s3-endpoint http://s3:9000 --s3-bucket skein --s3-key-id skein --s3-secret-key-file s3/secret
    volumes: ["configuration:/var/lib/skein"]

  # Holds the attached files. Only the nodes connect to it. In production, use a replicated store.
  s3:
    image: chrislusf/seaweedfs:4.18
    entrypoint: [sh, -ec]
    command:
      - |
        export AWS_ACCESS_KEY_ID=skein AWS_SECRET_ACCESS_KEY="$$(cat /etc/s3/secret)"
        shell() { echo "$$1" | weed shell -master=127.0.0.1:9333 2>/dev/null; }
        until shell s3.bucket.list | grep -q skein; do shell 's3.bucket.create -name skein' || sleep 1; done &
        exec weed server -dir=/data -ip=127.0.0.1 -master.volumeSizeLimitMB=256 -volume.max=0 \
          -s3 -s3.ip.bind=0.0.0.0 -s3.port=9000 -s3.port.iceberg=0
    stop_grace_period: 45s
    restart: unless-stopped
    depends_on:
      prepare: { condition: service_completed_successfully }
    volumes:
      - files:/data
      - { type: volume, source: configuration, target: /etc/s3, read_only: true, volume: { subpath: s3 } }

  node-1:
    <<: *node
    environment: { <<: *node-environment, NODE: "1" }
    volumes:
      - data-1:/var/lib/skein
      - { type: volume, source: configuration, target: /etc/skein, read_only: true, volume: { subpath: files/node-1 } }
      - &turn-secret { type: volume, source: configuration, target: /etc/turn, read_only: true, volume: { subpath: turn } }
  node-2:
    <<: *node
    environment: { <<: *node-environment, NODE: "2" }
    volumes:
      - data-2:/var/lib/skein
      - { type: volume, source: configuration, target: /etc/skein, read_only: true, volume: { subpath: files/node-2 } }
      - *turn-secret
  node-3:
    <<: *node
    environment: { <<: *node-environment, NODE: "3" }
    volumes:
      - data-3:/var/lib/skein
      - { type: volume, source: configuration, target: /etc/skein, read_only: true, volume: { subpath: files/node-3 } }
      - *turn-secret

  haproxy:
    image: haproxy:3.0
    command: [haproxy, -db, -f, /usr/local/etc/haproxy/haproxy.cfg]
    restart: unless-stopped
    depends_on: [node-1, node-2, node-3]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    networks:
      default: { ipv4_address: 172.28.74.10 }
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

  # An alternative to HAProxy for HTTPS: docker compose --profile nginx up
  nginx:
    profiles: [nginx]
    image: nginx:1.28
    command: [nginx, -g, "daemon off;"]
    restart: unless-stopped
    # nginx must look the nodes up again when Compose recreates them.
    depends_on:
      node-1: &restarts-nginx { condition: service_started, restart: true }
      node-2: *restarts-nginx
      node-3: *restarts-nginx
    ports: ["127.0.0.1:8443:443"]
    networks:
      default: { ipv4_address: 172.28.74.11 }
    volumes:
      - ../nginx/nginx.conf:/etc/nginx/nginx.conf:ro
      - { type: volume, source: configuration, target: /etc/nginx/skein, read_only: true, volume: { subpath: files/gateway } }

  # Relays calls between devices that cannot reach each other: docker compose --env-file calls.env up
  coturn:
    profiles: [calls]
    image: coturn/coturn:4.6.3
    # The owner of the secret. It goes into a file, because a command line is visible to all users of the host.
    user: "7400:7400"
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077 && cat /etc/coturn/turnserver.conf >/tmp/turnserver.conf
        echo "static-auth-secret=$$(cat /etc/turn/secret)" >>/tmp/turnserver.conf
        exec turnserver -c /tmp/turnserver.conf
    restart: unless-stopped
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    # The image's program has this capability, and does not start without it.
    cap_add: [NET_BIND_SERVICE]
    depends_on:
      prepare: { condition: service_completed_successfully }
    ports: ["127.0.0.1:3478:3478/udp", "127.0.0.1:3478:3478/tcp"]
    networks:
      default: { ipv4_address: 172.28.74.12 }
    volumes:
      - ./turnserver.conf:/etc/coturn/turnserver.conf:ro
      - *turn-secret

  prometheus:
    image: prom/prometheus:v3.5.0
    entrypoint: [prometheus, --config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - metrics:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-data-source.yml:/etc/grafana/provisioning/datasources/skein.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/skein.yml:ro
      - ../grafana:/etc/grafana/dashboards:ro

networks:
  default:
    ipam:
      # The addresses of the balancers and coturn are outside the range that Docker assigns from.
      config: [{ subnet: 172.28.74.0/24, ip_range: 172.28.74.128/25 }]

volumes:
  configuration:
  data-1:
  data-2:
  data-3:
  files:
  metrics:
