"""Signing in and out. Only these pages are served to anybody."""

from starlette.responses import RedirectResponse, Response

from rdq_server.console.page import Page, Routes, View
from rdq_server.problems import Problem
from rdq_server.signin.origins import inside


async def ask(page: Page) -> View:
    """Show the form."""
    return View("sign_in.html", "Sign in", problem=None)


async def sign_in(page: Page) -> View | Response:
    """Check a password, and go on to the page that was asked for."""
    name, password = page.form.get("name", ""), page.form.get("password", "")
    try:
        session = await page.sign_in.with_password(page.request, name, password)
    except Problem as problem:
        return View("sign_in.html", "Sign in", http_status=problem.status, problem=problem)
    response = RedirectResponse(inside(page.request, page.get("next") or ""), 303)
    page.sign_in.cookie.write(response, session)
    return response


async def sign_out(page: Page) -> Response:
    """End the session."""
    response = page.done("You are signed out.", page.url("/sign-in"))
    page.sign_in.cookie.delete(response)
    return response


ROUTES: Routes = {"GET /sign-in": ask, "POST /sign-in": sign_in, "POST /sign-out": sign_out}
