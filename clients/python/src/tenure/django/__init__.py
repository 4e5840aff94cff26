"""Django integration. To enable it, add ``"tenure.django"`` to ``INSTALLED_APPS``.

Tasks defined with ``django.tasks`` or its backport are then submitted to the cluster, and ``manage.py tenure_worker``
runs them.
"""

from .._calls.project import Project
from .._http import Transport
from ._defaults import DjangoProject
from ._guard import guard_real_cluster
from ._submit import client, submit_on_commit, task_of

Transport.guards.append(guard_real_cluster)
Project.current = DjangoProject()

__all__ = ["client", "submit_on_commit", "task_of"]
