"""Calls each endpoint with the OpenAI and Azure clients. Arguments: the node's URL and a token."""

import sys

import openai


def media(client: openai.OpenAI) -> None:
    assert client.moderations.create(input="Hello").results == []
    assert client.images.generate(prompt="A gate", background="transparent").data == []
    images = [("a.png", b"first"), ("b.png", b"second")]
    assert client.images.edit(model="a/painter", image=images, prompt="Open it", n=2).data == []
    assert client.images.create_variation(image=images[0]).data == []
    assert client.audio.speech.create(model="tts-1", voice="alloy", input="Hello").content == b"\xff\xfb"

    # The body is too large for the fast path.
    audio = ("a.mp3", bytes(1 << 20))
    assert client.audio.transcriptions.create(model="whisper-1", file=audio, response_format="text") == "Hello"
    assert client.audio.translations.create(model="whisper-1", file=b"\xff", response_format="text") == "Hello"


def responses(client: openai.OpenAI) -> None:
    conversation = client.conversations.create().id
    response = client.responses.create(model="gpt-4o", input="Hello", conversation=conversation).id
    assert client.responses.retrieve(response).status == "completed"
    events = client.responses.retrieve(response, stream=True, starting_after=1)
    assert [event.type for event in events] == ["response.completed"]
    assert client.responses.input_items.list(response).data == []
    assert client.responses.input_tokens.count(model="gpt-4o", input="Hello").input_tokens == 10
    client.responses.compact(model="gpt-4o", previous_response_id=response)
    client.responses.cancel(response)
    client.responses.delete(response)

    client.conversations.update(conversation, metadata={"topic": "gates"})
    client.conversations.items.create(conversation, items=[])
    assert client.conversations.items.list(conversation).data == []
    client.conversations.items.delete("msg_1", conversation_id=conversation)
    assert client.conversations.delete(conversation).id == conversation


def main(url: str, token: str) -> None:
    for client in (
        openai.OpenAI(base_url=f"{url}/openai/v1", api_key=token, max_retries=0),
        openai.AzureOpenAI(azure_endpoint=url, api_key=token, api_version="2024-10-21", max_retries=0),
    ):
        assert [model.id for model in client.models.list()] == ["gpt-4o", "only-a"]
        assert client.models.retrieve("a/gpt-4o").owned_by == "a"
        assert client.chat.completions.create(model="a/gpt-4o", messages=[]).choices[0].finish_reason == "stop"
        media(client)
        responses(client)


if __name__ == "__main__":
    main(*sys.argv[1:])
