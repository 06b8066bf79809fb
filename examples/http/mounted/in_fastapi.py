"""rdq under /rdq of a FastAPI application: uvicorn in_fastapi:application"""

import os

from fastapi import FastAPI

import rdq_server

rdq = rdq_server.app(os.environ["RDQ_DSN"], console=False)
application = FastAPI(lifespan=rdq.lifespan)
application.mount("/rdq", rdq)


@application.get("/")
def home() -> dict[str, str]:
    return {"shop": "open"}
