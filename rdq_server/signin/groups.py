"""Turns the groups that a proxy or an identity provider names into a PostgreSQL role."""

from collections.abc import Mapping, Sequence

from rdq_server.problems import Problem


def role_for(groups: Sequence[object], group_roles: Mapping[str, str]) -> str:
    """Return the role of the first entry whose group is exactly one of these, or raise a 403."""
    for group, role in group_roles.items():
        if group in groups:
            return role
    hint = "An administrator can give one of your groups a role with --group-role."
    raise Problem(403, "none of your groups has a role in this console", hint)
