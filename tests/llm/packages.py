"""Calls a Tollgate cluster with the OpenAI and Anthropic SDKs. Arguments: the node addresses."""

import sys

import anthropic
import openai

ANSWER = "Every gate has its keeper and each keeper counts what passes through."
QUESTION = [{"role": "user", "content": "What is a gate?"}]
LONG_QUESTION = [{"role": "user", "content": "What is a gate? " * 100}]


def by_openai(url: str) -> None:
    client = openai.OpenAI(base_url=f"{url}/openai/v1", api_key="unused", max_retries=0)
    answer = client.chat.completions.create(model="gpt", messages=QUESTION)
    assert answer.choices[0].message.content.strip() == ANSWER, answer
    assert answer.usage.completion_tokens == 12, answer.usage

    chunks = list(client.chat.completions.create(model="gpt", messages=QUESTION, stream=True))
    assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks).strip() == ANSWER
    options = {"include_usage": True}
    chunks = list(client.chat.completions.create(model="gpt", messages=QUESTION, stream=True, stream_options=options))
    assert chunks[-1].usage.completion_tokens == 12, chunks[-1]

    assert client.embeddings.create(model="gpt", input="gate").data[0].embedding == [0.25, -0.5, 0.75]
    assert [model.id for model in client.models.list()] == ["claude", "gpt"]
    assert client.models.retrieve("gpt").owned_by == "openai"

    for call, error, told in [
        ({"model": "unknown"}, openai.NotFoundError, "no provider serves the model"),
        (
            {"model": "gpt", "messages": [{"role": "user", "content": "/status 400"}]},
            openai.BadRequestError,
            "simulated failure",
        ),
        (
            {"model": "gpt", "messages": LONG_QUESTION, "extra_headers": {"x-tollgate-labels": "user=greedy"}},
            openai.UnprocessableEntityError,
            "exceeds the capacity",
        ),
    ]:
        try:
            client.chat.completions.create(**{"messages": QUESTION} | call)
        except error as raised:
            assert told in raised.message, raised.message
        else:
            raise AssertionError(f"{call} was answered")


def by_anthropic(url: str) -> None:
    client = anthropic.Anthropic(base_url=f"{url}/anthropic", api_key="unused", max_retries=0)
    answer = client.messages.create(model="claude", max_tokens=100, messages=QUESTION)
    assert answer.content[0].text.strip() == ANSWER, answer
    with client.messages.stream(model="claude", max_tokens=100, messages=QUESTION) as stream:
        assert "".join(stream.text_stream).strip() == ANSWER
        assert stream.get_final_message().usage.output_tokens == 12
    assert client.messages.count_tokens(model="claude", messages=QUESTION).input_tokens == 4
    try:
        client.messages.create(model="unknown", max_tokens=100, messages=QUESTION)
    except anthropic.NotFoundError as raised:
        assert raised.body["error"]["type"] == "not_found_error", raised.body
    else:
        raise AssertionError("an unknown model was answered")


for node in sys.argv[1:]:
    by_openai(node)
    by_anthropic(node)
