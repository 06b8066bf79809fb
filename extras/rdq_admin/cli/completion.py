"""``rdq-runner completion``: prints the script for completion in a shell."""

import click
from click.shell_completion import get_completion_class

PROGRAM = "rdq-runner"


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print the script that completes commands in your shell.

    \b
    Write the output to this file:
    - bash: ~/.local/share/bash-completion/completions/rdq-runner
    - zsh:  _rdq-runner, in a folder of $fpath
    - fish: ~/.config/fish/completions/rdq-runner.fish

    \b
    Example:
      rdq-runner completion bash
    """
    made = get_completion_class(shell)
    assert made is not None
    variable = f"_{PROGRAM.replace('-', '_').upper()}_COMPLETE"
    click.echo(made(context.find_root().command, {}, PROGRAM, variable).source())
