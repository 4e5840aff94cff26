"""The waits of the requests with which a job is read."""

import math
import unittest
from unittest import mock

from tenure._http.polling import poll


class Polling(unittest.TestCase):
    def test_an_early_first_answer_is_still_waited_for(self) -> None:
        http = mock.Mock(has_responded=True)
        http.send.return_value.json.side_effect = [False, True]
        list(poll(http, "/job", bool, math.inf, soon=True))
        assert [call.args[1] for call in http.send.call_args_list] == ["/job?wait=5ms", "/job?wait=2000ms"]
