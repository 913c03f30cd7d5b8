"""Calls a Tollgate cluster through LiteLLM. Arguments: the node addresses."""

import asyncio
import sys

import litellm

ANSWER = "Every gate has its keeper and each keeper counts what passes through."
QUESTION = [{"role": "user", "content": "What is a gate?"}]


async def call(url: str) -> None:
    openai = {"model": "openai/gpt", "api_base": f"{url}/openai/v1", "api_key": "unused", "num_retries": 0}
    claude = {"model": "anthropic/claude", "api_base": f"{url}/anthropic", "api_key": "unused", "num_retries": 0}
    for provider in (openai, claude):
        answer = litellm.completion(messages=QUESTION, max_tokens=100, **provider)
        assert answer.choices[0].message.content.strip() == ANSWER, answer
        assert answer.usage.completion_tokens == 12, answer.usage
        stream = await litellm.acompletion(messages=QUESTION, max_tokens=100, stream=True, **provider)
        parts = [chunk.choices[0].delta.content or "" async for chunk in stream]
        assert "".join(parts).strip() == ANSWER, parts

    embedding = litellm.embedding(model="openai/gpt", input=["gate"], api_base=f"{url}/openai/v1", api_key="unused")
    assert embedding.data[0]["embedding"] == [0.25, -0.5, 0.75], embedding
    for more, error in [
        ({"messages": [{"role": "user", "content": "/status 400"}]}, litellm.BadRequestError),
        ({"messages": QUESTION, "model": "openai/unknown"}, litellm.NotFoundError),
    ]:
        try:
            litellm.completion(**openai | more)
        except error:
            pass
        else:
            raise AssertionError(f"{more} was answered")


asyncio.run(call(sys.argv[1]))
