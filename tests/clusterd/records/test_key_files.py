"""Cluster keys on disk, across restarts (clusterd/records/key_files.py)."""

from hypothesis import given
from hypothesis import strategies as st

from clusterd.records import key_files
from transport.security.keyring import Keyring

KEY, NEXT = b"k" * 256, b"n" * 256


def test_the_first_start_uses_the_authkey():
    """Without a saved keyring the authkey is the first generation."""
    keyring = key_files.restore_keyring(KEY, None)
    assert keyring.current.secret == KEY and keyring.current.generation == key_files.FIRST_GENERATION


def test_a_rotation_survives_a_restart():
    """A restarted node has the same current and retired keys as before."""
    keyring = Keyring(1, KEY)
    keyring.add(2, NEXT)
    keyring.use(2)
    keyring.drop(1)
    again = key_files.restore_keyring(*key_files.encode_keyring(keyring))
    assert again.current.generation == 2 and again.current.secret == NEXT
    assert [k.generation for k in again.retired()] == [1]


def test_a_key_that_is_not_used_yet_survives_a_restart():
    """A key that was received for the next rotation is still live after a restart."""
    keyring = Keyring(1, KEY)
    keyring.add(2, NEXT)
    again = key_files.restore_keyring(*key_files.encode_keyring(keyring))
    assert again.current.generation == 1 and again.is_live(2)


def test_an_authkey_replaced_by_hand_starts_a_new_keyring():
    """The saved keyring is ignored if an administrator has replaced the authkey."""
    _, saved = key_files.encode_keyring(Keyring(7, KEY))
    assert key_files.restore_keyring(NEXT, saved).current.generation == key_files.FIRST_GENERATION


def test_a_rotated_key_contains_its_generation():
    """A rotated authkey works on a node without a saved keyring, because it contains its generation."""
    secret = key_files.new_secret(5, lambda size: b"r" * size)
    assert len(secret) == key_files.KEY_BYTES
    assert key_files.restore_keyring(secret, None).current.generation == 5
    assert key_files.generation_of(KEY) == key_files.FIRST_GENERATION


@given(st.binary(max_size=200), st.integers(0, 400))
def test_a_damaged_keyring_does_not_prevent_the_start(junk: bytes, at: int):
    """A node can start whatever its keyring file contains."""
    authkey, saved = key_files.encode_keyring(Keyring(7, KEY))
    assert key_files.restore_keyring(authkey, saved).current.generation == 7
    key_files.restore_keyring(authkey, saved[:at] + junk + saved[at + len(junk) :])


def test_a_keyring_with_contradictory_keys_is_ignored():
    """A keyring file is ignored if a generation is both live and retired, or if a key is too short."""
    for live, secret in ((0, NEXT), (1, b"short")):
        keyring = Keyring(3, KEY)
        keyring.add(4, NEXT)
        _, saved = key_files.encode_keyring(keyring)
        head = saved[: 1 + 32 + 8]
        one = (3).to_bytes(8, "big") + b"\1" + len(KEY).to_bytes(4, "big") + KEY
        other = (3 if not live else 4).to_bytes(8, "big") + bytes([live]) + len(secret).to_bytes(4, "big") + secret
        body = head + b"\2" + one + other
        assert saved.startswith(head + b"\2" + one)
        again = key_files.restore_keyring(KEY, body)
        assert again.current.generation == key_files.FIRST_GENERATION
