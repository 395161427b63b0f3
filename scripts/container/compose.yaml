# A pair with keys, and a worker for hash jobs. install.md in the manual shows how to create ./keys and .env.
name: workmanager

x-common: &common
  image: ${IMAGE:-workmanager:latest}
  # Only their owner can read the keys. Group 0 can write to the data volume.
  user: "${KEYS_OWNER:?set it in .env to the user ID that owns ./keys}:0"
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # Running programs and handlers get 25 s to finish, and 5 s more before they are killed.
  stop_grace_period: 45s
  # Delete ended jobs and outputs early if space is short, but keep them this long.
  # environment: {WORKMANAGER_MIN_RETENTION: 24h}

services:
  a:
    <<: *common
    command: node --keys /keys --advertise a:5000 --gossip a:7946 --join b:7946 --workers 0
    ports: ["127.0.0.1:5000:5000"]
    volumes:
      - data-a:/var/lib/workmanager
      # A mounted directory, unlike a mounted file, shows new tokens and renewed certificates.
      - {type: bind, source: ./keys/a, target: /keys, read_only: true, bind: {create_host_path: false}}

  b:
    <<: *common
    command: node --keys /keys --advertise b:5000 --gossip b:7946 --join a:7946 --workers 0
    ports: ["127.0.0.1:5001:5000"]
    volumes:
      - data-b:/var/lib/workmanager
      - {type: bind, source: ./keys/b, target: /keys, read_only: true, bind: {create_host_path: false}}

  worker:
    <<: *common
    command: worker --node https://a:5000,https://b:5000 --ca /run/secrets/ca --token @/run/secrets/token
    secrets: [ca, token]
    # The worker stops first, so that it can report its jobs.
    depends_on: [a, b]
    # The image's health check is for a node.
    healthcheck: {disable: true}

secrets:
  ca: {file: ./keys/ca.crt}
  token: {file: ./keys/worker.token}

volumes:
  data-a:
  data-b:
