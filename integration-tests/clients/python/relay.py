"""A TCP relay to the proxy that can lose responses."""

import contextlib
import socket
import threading


class Relay:
    def __init__(self, endpoints):
        self.proxy = tuple(endpoints.split(";")[0].split(":"))
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.clients = []
        self.muted = []
        threading.Thread(target=self.accept, daemon=True).start()

    def mute(self):
        """Discards the responses on the present connections."""
        self.muted = list(self.clients)

    def reset(self):
        """Closes the muted connections."""
        for client in self.muted:
            disconnect(client)

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            server = socket.create_connection(self.proxy)
            self.clients.append(client)
            for ends in (client, server), (server, client):
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(8192):
                if target not in self.muted:
                    target.sendall(data)
        disconnect(target)


def disconnect(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
