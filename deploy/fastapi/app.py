"""Five searches an hour per client address. Run with `TOLLGATE_URL=http://127.0.0.1:8080 uvicorn app:app`."""

from fastapi import Depends, FastAPI
from tollgate.fastapi import limit
from tollgate.web import ClientAddress

app = FastAPI()
per_client = limit("5/hour", identify=ClientAddress())


@app.get("/search", dependencies=[Depends(per_client)])
async def search():
    return {"results": []}
