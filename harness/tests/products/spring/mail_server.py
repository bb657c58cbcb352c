"""Replaces MailHog. Accepts mail by SMTP, and appends it to FERRET_DATA/mails.jsonl."""

import email
import json
import os
import re
import socketserver
from pathlib import Path

MAILS = Path(os.environ["FERRET_DATA"], "mails.jsonl")


class Session(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 mailhog\r\n")

        for line in self.rfile:
            command = line.strip().upper()
            if command == b"QUIT":
                self.wfile.write(b"221 bye\r\n")
                return

            if command == b"DATA":
                self.receive_mail()
            else:
                self.wfile.write(b"250 ok\r\n")

    def receive_mail(self):
        self.wfile.write(b"354 go ahead\r\n")

        data = b""
        for line in self.rfile:
            if line == b".\r\n":
                store(email.message_from_bytes(data))
                self.wfile.write(b"250 stored\r\n")
                return
            data += line


def store(mail):
    order = re.search(r"orderNumber: ([\w-]+)", mail.get_payload(decode=True).decode())[1]

    with MAILS.open("a") as file:
        file.write(json.dumps({"to": mail["To"], "subject": mail["Subject"], "order": order}) + "\n")
        file.flush()
        os.fsync(file.fileno())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


MAILS.touch()
with Server(("0.0.0.0", int(os.environ["FERRET_PORT"])), Session) as server:
    print("listening", flush=True)
    server.serve_forever(poll_interval=None)
