"""The parts of a worker.

The **supervisor** talks to the cluster (``registration``, ``reports``, ``waits``, ``link``) and has a ``pool`` of
children. A **child** runs the functions (``runner``). It is a process, or a thread of the supervisor if the application
asks for no processes (``children``). The two exchange ``messages``.

For example, ``registration`` polls a node and receives an attempt. The ``pool`` sends it to a child in a ``Start``
message, and the child's ``runner`` calls the function. The child sends ``Done``, and ``reports`` forwards the result to
the node. Both sides identify an attempt by its fencing token, which the code calls ``fence``.
"""
