"""Who is using the console. The API knows nothing of this package, so no cookie opens it.

A page does this, with one `SignIn` for the whole console::

    check_origin(request)                 # raises a 403 for a change that another site asks for
    person = await sign_in.who(request)   # the caller for the database, or None
    ...
    sign_in.renew(request, response)      # does nothing for background updates
"""

from rdq_server.signin.origins import check_origin
from rdq_server.signin.people import SignIn

__all__ = ["SignIn", "check_origin"]
