"""The engine that runs steps, and its stores: the cluster, and one in memory."""
