# S3 and the object browser in one unprivileged container; see docs/access/s3-containers.md.
name: holdfast

services:
  holdfast:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    # --insecure allows the console's plain HTTP on the container's address.
    command: [up, --no-mount, --s3, "0.0.0.0:9000", --console, "0.0.0.0:9001", --insecure]
    environment:
      HOLDFAST_S3_ACCESS_KEY_ID: ${HOLDFAST_S3_ACCESS_KEY_ID:-holdfast}
      HOLDFAST_S3_SECRET_ACCESS_KEY: ${HOLDFAST_S3_SECRET_ACCESS_KEY:?choose a secret of at least 8 characters}
      HOLDFAST_S3_BUCKETS: ${HOLDFAST_S3_BUCKETS:-data}
    # If you publish S3 on another port, add its URL to the command with --s3-endpoint.
    ports:
      - "127.0.0.1:9000:9000"
      - "127.0.0.1:9001:9001"
    healthcheck:
      test: [CMD, holdfast, s3, probe]
      interval: 5s
      start_period: 60s
    # The nodes take their host label from this name.
    hostname: holdfast
    user: "65534:65534"
    cap_drop: [ALL]
    working_dir: /data
    volumes:
      - data:/data
    restart: unless-stopped
    # A stop takes up to 20 s.
    stop_grace_period: 30s

volumes:
  data:
