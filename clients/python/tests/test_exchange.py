"""Answers in HTTP, as nodes and proxies send them."""

from __future__ import annotations

import random
import unittest
from typing import Any

from tenure._http.exchange import Response, exchange

ANSWERS = {
    b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello": (200, b"hello", True),
    b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n": (204, b"", True),
    b"HTTP/1.1 200\r\ntransfer-encoding: Chunked\r\n\r\n2;a=b\r\nhe\r\n3\r\nllo\r\n0\r\nA: b\r\n\r\n": (
        200,
        b"hello",
        True,
    ),
    b"HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\ncontent-length:2\r\n\r\nno": (502, b"no", False),
    b"HTTP/1.0 200 OK\r\n\r\nuntil the end": (200, b"until the end", False),
}


class Pieces:
    """A socket that has an answer in pieces of random sizes."""

    def __init__(self, answer: bytes, dice: random.Random) -> None:
        self.answer, self.dice = answer, dice

    def sendall(self, data: bytes) -> None:
        pass

    def recv(self, size: int) -> bytes:
        count = self.dice.randint(1, 20)
        piece, self.answer = self.answer[:count], self.answer[count:]
        return piece


def read(answer: bytes, seed: int, path: str = "/", **headers: str) -> Response:
    pieces: Any = Pieces(answer, random.Random(seed))
    return exchange(pieces, "GET", path, headers, b"")


class Answers(unittest.TestCase):
    def test_each_form_of_a_body_is_read_in_any_pieces(self) -> None:
        for seed in range(100):
            for answer, wanted in ANSWERS.items():
                status, _, body, is_reusable = read(answer, seed)
                assert (status, body, is_reusable) == wanted

    def test_an_answer_that_is_cut_or_endless_is_an_error(self) -> None:
        for answer in list(ANSWERS)[:4]:
            for length in range(len(answer)):
                self.assertRaises(OSError, read, answer[:length], length)
        for endless in (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n", b"x" * 70_000):
            self.assertRaisesRegex(OSError, "too large|not valid HTTP", read, endless, 0)

    def test_a_damaged_answer_raises_no_other_error(self) -> None:
        for seed in range(5000):
            dice = random.Random(seed)
            damaged = bytearray(dice.choice(list(ANSWERS)))
            damaged[dice.randrange(len(damaged))] = dice.choice(b"\0\r\n-9f: \xb2\xff")
            try:
                read(bytes(damaged), seed)
            except OSError:
                continue

    def test_no_text_adds_a_line_to_a_request(self) -> None:
        self.assertRaises(ValueError, read, b"", 0, "/a\r\nHost: other")
        self.assertRaises(ValueError, read, b"", 0, Key="a\r\nHost: other")
