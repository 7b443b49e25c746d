# A small cluster on one machine: docker build -t ferromq:0.6.0 FOLDER (see README.md), then docker compose up
# The ports are published on loopback, because the cluster is open (auth.enabled=false in open.env) until FERROMQ_SECRETS
# names a folder of deploy/secrets. Add secrets before you publish them on another address.
services:
  nameserver:
    image: ferromq:0.6.0
    command: [server, nameserver, --set, bindAddress=0.0.0.0]
    ports: ["127.0.0.1:9876:9876"]
    # A later file overrides an earlier one.
    env_file: &secret [open.env, {path: "${FERROMQ_SECRETS:-.}/settings.env", required: false}]
    volumes: ["${FERROMQ_SECRETS:-secrets}${FERROMQ_SECRETS:+/files}:/run/secrets/ferromq:ro"]
  broker-a: &broker
    image: ferromq:0.6.0
    command: [server, broker]
    env_file: *secret
    environment: &settings
      FERROMQ_BROKER__BROKER_NAME: broker-a
      FERROMQ_BROKER__BROKER_IP1: broker-a
      FERROMQ_BROKER__NAMESRV_ADDR: "nameserver:9876"
      FERROMQ_BROKER__STORE_PATH_ROOT_DIR: /var/lib/ferromq/store
    depends_on: {nameserver: {condition: service_started}}
    volumes: ["store-a:/var/lib/ferromq", "${FERROMQ_SECRETS:-secrets}${FERROMQ_SECRETS:+/files}:/run/secrets/ferromq:ro"]
    stop_grace_period: 60s
  broker-b:
    <<: *broker
    environment:
      <<: *settings
      FERROMQ_BROKER__BROKER_NAME: broker-b
      FERROMQ_BROKER__BROKER_IP1: broker-b
    volumes: ["store-b:/var/lib/ferromq", "${FERROMQ_SECRETS:-secrets}${FERROMQ_SECRETS:+/files}:/run/secrets/ferromq:ro"]
  # Clients outside Docker come in here: it tells them the address that they dialled.
  proxy:
    image: ferromq:0.6.0
    command: [server, proxy, -n, "nameserver:9876", --set, bindAddress=0.0.0.0, --kafka-port, "9092", --data, /var/lib/ferromq]
    # A Kafka request has no host name, so clients on other machines need this machine's name here. Other containers use proxy:8081.
    environment: {FERROMQ_PROXY__KAFKA_ADVERTISE: "127.0.0.1:9092"}
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8081:8081", "127.0.0.1:9092:9092"]
    env_file: *secret
    # The volume has the key of stored secrets, unless FERROMQ_SECRETS provides one.
    volumes: ["proxy:/var/lib/ferromq", "${FERROMQ_SECRETS:-secrets}${FERROMQ_SECRETS:+/files}:/run/secrets/ferromq:ro"]
    depends_on: {nameserver: {condition: service_started}}
volumes: {store-a: {}, store-b: {}, proxy: {}, secrets: {}}
