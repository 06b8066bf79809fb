"""rdq under /rdq of a Django project: uvicorn in_django:application"""

import os

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import JsonResponse
from django.urls import path
from starlette.routing import Mount, Router

import rdq_server

# Your project has these two in its settings.py and urls.py.
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1", "localhost"])
urlpatterns = [path("", lambda request: JsonResponse({"shop": "open"}))]

# This goes into its asgi.py.
rdq = rdq_server.app(os.environ["RDQ_DSN"], console=False)
routes = [Mount("/rdq", rdq), Mount("", get_asgi_application())]
application = Router(routes, lifespan=rdq.lifespan)
