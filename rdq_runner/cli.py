"""The entry point of ``rdq-runner``. The command line itself is the package `rdq_admin`."""

try:
    from rdq_admin.cli import main
except ModuleNotFoundError as error:
    if error.name == "rdq_admin":
        error.add_note(
            "The command line is in the folder extras/ of a checkout."
            " If rdq was installed with pip install -e, repeat that command."
        )
    raise

__all__ = ["main"]
