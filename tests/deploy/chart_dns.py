"""The DNS of a Kubernetes cluster, from the EndpointSlices that the real controller writes.

Like CoreDNS, it caches answers, so the name of a new pod is missing or stale at first. There is no kube-proxy, so the
name of a Service leads directly to its ready pods.
"""

import socket
import struct
import threading
import time

from chart_control_plane import GATEWAY

DOMAIN = "svc.cluster.local"
CACHE_S = 8
TYPE_A = 1
NO_SUCH_NAME = 3


def resolv_conf(namespace):
    return f"nameserver {GATEWAY}\nsearch {namespace}.{DOMAIN} {DOMAIN} cluster.local\noptions ndots:5\n"


class Dns:
    def __init__(self, api):
        self._api = api
        self._cache = {}  # For each name: when the entry expires, and the addresses.
        self._is_frozen = False
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((GATEWAY, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def freeze(self):
        """Keeps the cached names of pods until `thaw`."""
        self._is_frozen = True

    def thaw(self):
        self._is_frozen = False

    def _look_up(self, labels):
        """`labels`: [SERVICE, NAMESPACE] or [POD, SERVICE, NAMESPACE]."""
        *pod, service, namespace = labels
        slices = self._api.items(f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
                                 f"?labelSelector=kubernetes.io/service-name={service}")
        endpoints = [endpoint for one in slices for endpoint in one["endpoints"] or []]
        return [endpoint["addresses"][0] for endpoint in endpoints
                if endpoint["conditions"]["ready"] and pod in ([], [endpoint.get("hostname")])]

    def _addresses_of(self, name):
        labels = name.removesuffix("." + DOMAIN).split(".")
        if not name.endswith(DOMAIN) or len(labels) not in (2, 3):
            return []
        is_pod = len(labels) == 3
        expiry, addresses = self._cache.get(name, (None, []))
        if expiry is None or (time.monotonic() > expiry and not (is_pod and self._is_frozen)):
            addresses = self._look_up(labels)
            self._cache[name] = (time.monotonic() + (CACHE_S if is_pod else 0.5), addresses)
        return addresses

    def _serve(self):
        while True:
            query, client = self._socket.recvfrom(512)
            labels, end = [], 12
            while query[end]:
                labels.append(query[end + 1:end + 1 + query[end]].decode().lower())
                end += 1 + query[end]
            (kind,) = struct.unpack_from("!H", query, end + 1)
            addresses = self._addresses_of(".".join(labels))
            # Each record points to the name in the question, and has no time to live.
            records = [struct.pack("!HHHIH", 0xC00C, TYPE_A, 1, 0, 4) + socket.inet_aton(address)
                       for address in addresses if kind == TYPE_A]
            flags = 0x8580 | (0 if addresses else NO_SUCH_NAME)
            header = query[:2] + struct.pack("!HHHHH", flags, 1, len(records), 0, 0)
            self._socket.sendto(header + query[12:end + 5] + b"".join(records), client)
