"""A service that answers everything with garbage: `python -m tests.support.services.nonsense
SOCKET`."""

import os
import socket
import sys


def main(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        os.chmod(path, 0o777)
        listener.listen(64)
        while True:
            stream, _ = listener.accept()
            with stream:
                try:
                    stream.recv(65536)
                    stream.sendall(b"\x1b[2J\xff\x00garbage\r\n" * 200)
                except OSError:
                    continue  # it hung up on us, as it may


if __name__ == "__main__":
    main(sys.argv[1])
