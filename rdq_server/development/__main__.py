"""``python -m rdq_server.development``."""

try:
    from rdq_server.development.console import main

    main()
except ImportError:
    print("To get the web console here too, run pip install 'rdq-runner[server]'", flush=True)
