"""The parts of a worker.

The **supervisor** talks to the cluster (``registration``, ``reports``, ``waits``, ``link``) and has a ``pool`` of
children. A **child** runs the functions (``runner``). It is a process, or a thread of the supervisor if the application
asks for no processes (``children``). The two exchange ``messages``.
"""
