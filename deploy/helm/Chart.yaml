apiVersion: v2
name: lamppost
description: A replicated key-value store that takes writes at any time, and optional function servers
# Placeholders: ./run release sets both versions.
version: 0.0.0
appVersion: 0.0.0
kubeVersion: ">=1.27.0-0"
