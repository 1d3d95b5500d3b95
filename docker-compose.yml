# Ebbmark on one Cassandra node:
#
#     docker compose up --build --wait
#
# Then open http://127.0.0.1:8080/status. For production, run three nodes and set replication=3: see docs/cassandra.md.
services:
  ebbmark:
    build:
      context: .
      dockerfile: deploy/Dockerfile
    image: ebbmark
    depends_on:
      cassandra:
        condition: service_healthy
    environment:
      EBBMARK_STORE: cassandra://cassandra/ebbmark?dc=datacenter1&replication=1
      # The address inside the container. Only this machine reaches it, through the port below, so it needs no API keys.
      EBBMARK_LISTEN: 0.0.0.0:8080
      EBBMARK_ALLOW_PUBLIC: "on"
    ports:
      - 127.0.0.1:8080:8080
    init: true
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    restart: unless-stopped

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
