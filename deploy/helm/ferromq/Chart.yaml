apiVersion: v2
name: ferromq
description: Nameservers, brokers and proxies that speak RocketMQ's and Kafka's protocols
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
