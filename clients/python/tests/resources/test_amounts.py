"""The amounts in submissions and in offers."""

import os
import unittest
from unittest import mock

from mock_cluster import MockCluster

import tenure
from tenure._forms.resources import amounts_of
from tenure._processes.runtimes import environment_with
from tenure._worker.command.running import _offer
from tenure._worker.offer import offer_of


class Amounts(unittest.TestCase):
    def test_memory_has_binary_units_and_amounts_are_whole(self) -> None:
        for size in ("1.5GiB", "1.5GB", "1536m", "1536 Mi", 3 << 29, 1.5 * 2**30):
            assert amounts_of({"memory": size}) == {"memory": 3 << 29}
        for wrong in ("512", "much", -1, 0.5, True, None, float("inf"), float("nan")):
            self.assertRaises(ValueError, amounts_of, {"memory": wrong})
        self.assertRaises(TypeError, amounts_of, ["gpus"])

    def test_a_submission_replaces_the_amounts_of_the_decorator_by_name(self) -> None:
        train = tenure.task(name="train", resources={"gpus": 1, "memory": "1KiB"})(lambda: None)
        with MockCluster() as cluster, tenure.Client(cluster.nodes) as client:
            for own, sent in [({"memory": 5}, {"gpus": 1, "memory": 5}), ({"gpus": 0, "memory": 0}, None)]:
                assert cluster.tasks[client.submit(train, resources=own).id].get("resources") == sent

    def test_a_worker_refuses_two_amounts_for_one_name(self) -> None:
        options = {**dict.fromkeys(("cpus", "memory", "gpus", "gpu_ids")), "resource": [("a", 1), ("a", 2)]}
        self.assertRaisesRegex(ValueError, "two amounts", _offer, options)

    def test_a_worker_offers_only_gpus_that_it_may_use(self) -> None:
        with mock.patch.dict(os.environ, CUDA_VISIBLE_DEVICES="5,3,-1,7"):
            assert offer_of({}, None) == offer_of({"gpus": 0}, None) == {}
            assert offer_of({"gpus": 1}, None) == offer_of({}, [5]) == {"resources": {"gpus": 1}, "gpu_ids": ["5"]}
            for wrong in [({"gpus": 3}, None), ({"gpus": 1}, "0,1"), ({}, "0,0"), ({}, "0,")]:
                self.assertRaises(ValueError, offer_of, *wrong)

    def test_inherited_gpus_keep_their_meaning(self) -> None:
        for variable in ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES"):
            with mock.patch.dict(os.environ, {variable: "2,3"}, clear=True):
                assert offer_of({"gpus": 2}, None)["gpu_ids"] == ["2", "3"]
                assert environment_with({"CUDA_VISIBLE_DEVICES": "3"}) == {"CUDA_VISIBLE_DEVICES": "3", variable: "3"}
