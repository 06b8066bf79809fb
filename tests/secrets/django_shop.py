"""A task of Django that fails on its arguments. Django imports it as the project's URLs."""

from django.tasks import task

urlpatterns = []


@task
def charge(order, card, email, token, name):
    int(f"{name} {card}")
