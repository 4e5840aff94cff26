"""Shards: a fixed number of partitions that are divided evenly among the processes that have joined."""

from ._async import AsyncShard, AsyncShardMembership, AsyncShards
from ._membership import ShardMembership
from ._set import ShardHolder, Shards, ShardSetRow
from ._shard import Shard

__all__ = [
    "AsyncShard",
    "AsyncShardMembership",
    "AsyncShards",
    "Shard",
    "ShardHolder",
    "ShardMembership",
    "ShardSetRow",
    "Shards",
]
