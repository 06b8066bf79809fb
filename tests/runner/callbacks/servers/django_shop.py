"""Shop.java on Django's own server. It takes the port."""

import sys

from django.conf import settings
from django.core.management import execute_from_command_line
from django.http import HttpResponse
from django.urls import path

keys = set()


def hook(request):
    key = request.headers["Idempotency-Key"]
    status = 200 if key in keys else int(request.headers["rdq-handler"])
    keys.add(key)
    return HttpResponse(key, status=status)


urlpatterns = [path("", hook)]

if __name__ == "__main__":
    settings.configure(
        ALLOWED_HOSTS=["127.0.0.1"],
        # It gives responses their length, without which the server would close each connection.
        MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
        ROOT_URLCONF=__name__,
    )
    execute_from_command_line(["shop", "runserver", "--noreload", f"127.0.0.1:{sys.argv[1]}"])
