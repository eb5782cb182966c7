"""Reads and writes the few SPDY/3.1 frames that port-forward and exec use. Pure.

No maintained Python library speaks SPDY. Like Kubernetes, this ignores flow control and settings.
The parser holds at most one control frame, and passes data on as it arrives.

Source: SPDY Protocol Draft 3.1, sections 2.2 and 2.6.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator

from edgek.errors import BadRequest
from edgek.util.classes import field, frozen

VERSION_HEADER = "x-stream-protocol-version"
CONTROL_BYTES_MAX = 16_384  # of a control frame, and of its headers once they are decompressed
REFUSED_STREAM, CANCEL = 3, 5  # reasons for a Reset
_CONTROL = 0x8003  # the control bit and the version
_SYN_STREAM, _SYN_REPLY, _RST_STREAM, _PING, _HEADERS = 1, 2, 3, 6, 8
_FIN = 1
_ID_MASK = 0x7FFF_FFFF
_HEAD = struct.Struct(">II")
# The protocol prescribes this zlib dictionary for headers. Its Adler-32 checksum is 0xe3c6a7c2.
_WORDS = (
    b"options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,accept-language,"
    b"accept-ranges,age,allow,authorization,cache-control,connection,content-base,content-encoding,"
    b"content-language,content-length,content-location,content-md5,content-range,content-type,date,"
    b"etag,expect,expires,from,host,if-match,if-modified-since,if-none-match,if-range,"
    b"if-unmodified-since,last-modified,location,max-forwards,pragma,proxy-authenticate,"
    b"proxy-authorization,range,referer,retry-after,server,te,trailer,transfer-encoding,upgrade,"
    b"user-agent,vary,via,warning,www-authenticate,method,get,status,200 OK,version,HTTP/1.1,url,"
    b"public,set-cookie,keep-alive,origin"
)
DICTIONARY = b"".join(len(word).to_bytes(4) + word for word in _WORDS.split(b",")) + (
    b"100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505"
    b"203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request"
    b"401 Unauthorized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented"
    b"503 Service UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 "
    b"Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,"
    b"application/xml,application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age="
    b"gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0."
)


@frozen
class Open:
    stream: int
    headers: dict[str, str] = field(factory=dict)


@frozen
class Accept:
    stream: int


@frozen
class Data:
    stream: int
    data: bytes = b""
    last: bool = False


@frozen
class Reset:
    stream: int
    reason: int = CANCEL


@frozen
class Ping:
    number: int  # odd if the client chose it


Frame = Open | Accept | Data | Reset | Ping


def upgrade_headers(protocol: str) -> tuple[tuple[str, str], ...]:
    """The headers of the 101 answer."""
    return ("connection", "Upgrade"), ("upgrade", "SPDY/3.1"), (VERSION_HEADER, protocol)


class Parser:
    """Turns the bytes of one direction into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._inflate = zlib.decompressobj(zdict=DICTIONARY)
        self._data = Data(0)  # the data frame that is being read
        self._left = 0  # how many of its bytes have not arrived yet

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Raises BadRequest, after which the parser is useless."""
        self._buffer += data
        while True:
            if self._left and self._buffer:
                piece = self._take(self._left)
                self._left -= len(piece)
                yield Data(self._data.stream, piece, self._data.last and not self._left)
                continue
            if len(self._buffer) < _HEAD.size:
                return
            first, second = _HEAD.unpack_from(self._buffer)
            flags, length = second >> 24, second & 0xFF_FFFF
            if first <= _ID_MASK:
                self._take(_HEAD.size)
                self._data, self._left = Data(first, last=bool(flags & _FIN)), length
                if not length:
                    yield self._data
            elif first >> 16 != _CONTROL or length > CONTROL_BYTES_MAX:
                raise BadRequest("read SPDY: a control frame is too large or not of version 3")
            elif len(self._buffer) < _HEAD.size + length:
                return
            else:
                body = self._take(_HEAD.size + length)[_HEAD.size :]
                try:
                    yield from self._control(first & 0xFFFF, flags, body)
                except (struct.error, zlib.error) as error:
                    raise BadRequest(f"read SPDY: malformed control frame: {error}") from error

    def _take(self, count: int) -> bytes:
        taken = bytes(self._buffer[:count])
        del self._buffer[:count]
        return taken

    def _control(self, type_: int, flags: int, body: bytes) -> Iterator[Frame]:
        (number,) = struct.unpack_from(">I", body)
        stream = number & _ID_MASK
        if type_ == _SYN_STREAM:
            yield Open(stream, self._headers(body[10:]))
        elif type_ in (_SYN_REPLY, _HEADERS):
            self._headers(body[4:])  # All headers of a connection are one zlib stream.
            if type_ == _SYN_REPLY:
                yield Accept(stream)
        elif type_ == _RST_STREAM:
            yield Reset(stream, _HEAD.unpack(body)[1])
        elif type_ == _PING:
            yield Ping(number)
        if type_ in (_SYN_STREAM, _SYN_REPLY, _HEADERS) and flags & _FIN:
            yield Data(stream, last=True)

    def _headers(self, compressed: bytes) -> dict[str, str]:
        block = self._inflate.decompress(compressed, CONTROL_BYTES_MAX)
        if len(block) == CONTROL_BYTES_MAX or self._inflate.eof:
            raise BadRequest("read SPDY: the headers are too large, or their zlib stream has ended")
        (count,), at = struct.unpack_from(">I", block), 4
        texts = []
        for _ in range(2 * count):  # A count that is too high runs into the end of the block.
            (size,) = struct.unpack_from(">I", block, at)
            texts.append(block[at + 4 : at + 4 + size].decode("latin-1"))
            at += 4 + size
        return dict(zip(texts[::2], texts[1::2], strict=True))


class Encoder:
    """Turns frames into bytes, which must be sent in the order in which they were encoded."""

    def __init__(self) -> None:
        self._deflate = zlib.compressobj(zdict=DICTIONARY)

    def encode(self, frame: Frame) -> bytes:
        match frame:
            case Data(stream, data, last):
                return _HEAD.pack(stream, last << 24 | len(data)) + data
            case Open(stream, headers):
                type_, body = _SYN_STREAM, struct.pack(">I6x", stream) + self._headers(headers)
            case Accept(stream):
                type_, body = _SYN_REPLY, stream.to_bytes(4) + self._headers({})
            case Reset(stream, reason):
                type_, body = _RST_STREAM, _HEAD.pack(stream, reason)
            case Ping(number):
                type_, body = _PING, number.to_bytes(4)
        return _HEAD.pack(_CONTROL << 16 | type_, len(body)) + body

    def _headers(self, headers: dict[str, str]) -> bytes:
        texts = (text.encode("latin-1") for pair in headers.items() for text in pair)
        block = len(headers).to_bytes(4) + b"".join(len(t).to_bytes(4) + t for t in texts)
        return self._deflate.compress(block) + self._deflate.flush(zlib.Z_SYNC_FLUSH)
