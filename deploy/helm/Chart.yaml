apiVersion: v2
name: lamppost
description: A replicated key-value store (a pair with failover, or a leaderless cluster), with optional function servers
# Placeholders: ./run release sets both versions.
version: 0.0.0
appVersion: 0.0.0
kubeVersion: ">=1.27.0-0"
