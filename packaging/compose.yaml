# Runs a node in a container. First import the image with `docker load`: its archive ships with this file.
services:
  eigenshift:
    image: eigenshift:VERSION
    restart: always
    # Leaves time for a graceful shutdown, which transfers leadership.
    stop_grace_period: 30s
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # By default, Docker keeps the whole log, usually on the disk that also holds the data volume.
    logging:
      driver: json-file
      options:
        max-size: 50m
        max-file: "5"
    healthcheck:
      test: ["CMD", "/usr/bin/eigenshift", "ready"]
      interval: 30s
      start_period: 60s
    ports: ["7100:7100", "8100:8100"]
    volumes:
      # eigenshift.toml, and the key and password files that it references
      - ./config:/etc/eigenshift:ro
      - data:/var/lib/eigenshift
volumes:
  data:
