"""The parts of a worker.

The **supervisor** talks to the cluster (``registration``, ``reports``, ``waits``, ``link``) and has a ``pool`` of
executors. An **executor** runs the functions (``runner``). It is a process, or a thread of the supervisor if the
application asks for no processes (``executors``). The two exchange ``messages``.

For example, ``registration`` polls a node and receives an attempt. The ``pool`` sends it to an executor in a ``Start``
message, and the executor's ``runner`` calls the function. The executor sends ``Done``, and ``reports`` forwards the
result to the node. Both sides identify an attempt by its fencing token, which the code calls ``fence``.
"""
