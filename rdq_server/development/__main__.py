"""``python -m rdq_server.development``."""

try:
    from rdq_server.development.console import main

    main()
except ImportError:
    print("To get the web console here too, pip install '.[server]' in rdq's checkout", flush=True)
