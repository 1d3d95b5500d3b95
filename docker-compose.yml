# Two servers behind a proxy, on one Cassandra node:
#
#     docker compose up --build --wait
#
# Then open http://127.0.0.1:8080/ui/. For production, run three nodes and set replication=3: see docs/cassandra.md.
x-confined: &confined
  init: true
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-store: &store cassandra://cassandra/ebbmark?dc=datacenter1&replication=1

services:
  proxy:
    <<: *confined
    image: haproxy:3.2-alpine
    depends_on:
      ebbmark:
        condition: service_healthy
    volumes:
      - ./deploy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
    ports:
      - 127.0.0.1:8080:8080
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/readyz"]
      interval: 2s
      start_period: 30s
    restart: unless-stopped

  ebbmark:
    <<: *confined
    image: ebbmark
    pull_policy: never
    deploy:
      replicas: 2
    depends_on:
      migrate:
        condition: service_completed_successfully
    environment:
      EBBMARK_STORE: *store
      EBBMARK_MIGRATE: "off"
      EBBMARK_LISTEN: 0.0.0.0:8080
      # Only this machine and these containers reach the servers, so they ask for no API keys.
      EBBMARK_ALLOW_PUBLIC: "on"
      # Workers in this file call http://proxy:8080. The servers refuse other names, which keeps web pages out.
      EBBMARK_ALLOWED_HOSTS: proxy
    stop_grace_period: 30s
    restart: unless-stopped

  # Creates the keyspace, and ends.
  migrate:
    <<: *confined
    build:
      context: .
      dockerfile: deploy/Dockerfile
    image: ebbmark
    command: [migrate]
    depends_on:
      cassandra:
        condition: service_healthy
    environment:
      EBBMARK_STORE: *store

  cassandra:
    image: cassandra:5.0
    environment:
      CASSANDRA_CLUSTER_NAME: ebbmark
      MAX_HEAP_SIZE: 1G
      HEAP_NEWSIZE: 256M
      # These set values of cassandra.yaml:
      # - Paxos v2 makes a conditional write in two round trips instead of four.
      # - By default, a crash loses the writes of the last ten seconds, and this node has the only copy. With `group`,
      #   Cassandra acknowledges a write after it is on the disk, and syncs all writes of 2 ms at once.
      JVM_EXTRA_OPTS: >-
        -Dcassandra.config.allow_system_properties=true
        -Dcassandra.settings.paxos_variant=v2
        -Dcassandra.settings.commitlog_sync=group
        -Dcassandra.settings.commitlog_sync_group_window=2ms
        -Dcassandra.settings.commitlog_sync_period=0ms
    volumes:
      - cassandra:/var/lib/cassandra
    healthcheck:
      test: ["CMD-SHELL", "cqlsh -e 'SELECT release_version FROM system.local' > /dev/null"]
      interval: 10s
      timeout: 20s
      retries: 12
      start_period: 60s
    ulimits:
      nofile: 100000
    stop_grace_period: 1m
    restart: unless-stopped

volumes:
  cassandra:
