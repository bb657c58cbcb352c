"""Runs the demo's shop.py from the working directory, with TLS on each socket and the checks of Python 3.13."""

import os
import runpy
import socket
import ssl
import sys

context = ssl.create_default_context()
context.verify_flags |= ssl.VERIFY_X509_STRICT
context.maximum_version = ssl.TLSVersion[os.environ.get("VERSION", "TLSv1_3")]
plain_socket = socket.socket
socket.socket = lambda: context.wrap_socket(plain_socket(), server_hostname=os.environ.get("SERVER", "127.0.0.1"))
sys.path.insert(0, ".")
runpy.run_path("shop.py", run_name="__main__")
