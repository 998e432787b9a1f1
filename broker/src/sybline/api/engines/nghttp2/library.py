"""Loads the system's libnghttp2 with ctypes, and declares the part of nghttp2.h that is used."""

import ctypes
import functools
import sys
from ctypes import POINTER, c_char_p, c_int, c_int32, c_size_t, c_ssize_t, c_uint8, c_uint32, c_uint64, c_void_p
from typing import Any, Final

from sybline.api.engines.interface import EngineUnavailableError

FILE_NAME: Final = "libnghttp2.14.dylib" if sys.platform == "darwin" else "libnghttp2.so.14"
# Distributions backport fixes without changing the version, so a fix is recognised by the function that came with it.
_FIXES: Final = {
    "nghttp2_option_set_stream_reset_rate_limit": "CVE-2023-44487 (rapid reset)",
    "nghttp2_option_set_max_continuations": "CVE-2024-28182 (CONTINUATION flood)",
}


class Field(ctypes.Structure):
    """The C struct nghttp2_nv: the name and value of a header."""

    _fields_ = (
        ("name", c_char_p),
        ("value", c_char_p),
        ("name_size", c_size_t),
        ("value_size", c_size_t),
        ("flags", c_uint8),
    )


class Setting(ctypes.Structure):
    """The C struct nghttp2_settings_entry: one HTTP/2 setting."""

    _fields_ = (("id", c_int32), ("value", c_uint32))


class DataProvider(ctypes.Structure):
    """The C struct nghttp2_data_provider: the callback that supplies response bytes."""

    _fields_ = (("source", c_void_p), ("read", c_void_p))


class _VersionInfo(ctypes.Structure):
    """The leading fields of the C struct nghttp2_info."""

    _fields_ = (("age", c_int), ("number", c_int), ("version", c_char_p))


# The result and the parameters of each function, without the prefix `nghttp2_`.
_FUNCTIONS: Final[dict[str, tuple[Any, ...]]] = {
    "version": (POINTER(_VersionInfo), c_int),
    "strerror": (c_char_p, c_int),
    "option_new": (c_int, c_void_p),
    "option_set_max_continuations": (None, c_void_p, c_size_t),
    "option_set_no_auto_ping_ack": (None, c_void_p, c_int),
    "option_set_no_auto_window_update": (None, c_void_p, c_int),
    "option_set_no_closed_streams": (None, c_void_p, c_int),
    "option_set_no_http_messaging": (None, c_void_p, c_int),
    "option_set_stream_reset_rate_limit": (None, c_void_p, c_uint64, c_uint64),
    "session_callbacks_new": (c_int, c_void_p),
    "session_callbacks_set_on_begin_headers_callback": (None, c_void_p, c_void_p),
    "session_callbacks_set_on_data_chunk_recv_callback": (None, c_void_p, c_void_p),
    "session_callbacks_set_on_frame_recv_callback": (None, c_void_p, c_void_p),
    "session_callbacks_set_on_header_callback": (None, c_void_p, c_void_p),
    "session_callbacks_set_on_stream_close_callback": (None, c_void_p, c_void_p),
    "session_server_new2": (c_int, c_void_p, c_void_p, ctypes.py_object, c_void_p),
    "session_del": (None, c_void_p),
    "session_mem_recv": (c_ssize_t, c_void_p, c_char_p, c_size_t),
    "session_mem_send": (c_ssize_t, c_void_p, c_void_p),
    "session_want_read": (c_int, c_void_p),
    "session_want_write": (c_int, c_void_p),
    "session_get_last_proc_stream_id": (c_int32, c_void_p),
    "session_get_outbound_queue_size": (c_size_t, c_void_p),
    "session_consume_connection": (c_int, c_void_p, c_size_t),
    "session_consume_stream": (c_int, c_void_p, c_int32, c_size_t),
    "session_set_local_window_size": (c_int, c_void_p, c_uint8, c_int32, c_int32),
    "submit_data": (c_int, c_void_p, c_uint8, c_int32, c_void_p),
    "submit_goaway": (c_int, c_void_p, c_uint8, c_int32, c_uint32, c_char_p, c_size_t),
    "submit_headers": (c_int32, c_void_p, c_uint8, c_int32, c_void_p, c_void_p, c_size_t, c_void_p),
    "submit_ping": (c_int, c_void_p, c_uint8, c_char_p),
    "submit_rst_stream": (c_int, c_void_p, c_uint8, c_int32, c_uint32),
    "submit_settings": (c_int, c_void_p, c_uint8, c_void_p, c_size_t),
    "submit_shutdown_notice": (c_int, c_void_p),
}


@functools.cache
def load_library() -> ctypes.PyDLL:
    """Return the library. Its functions keep the GIL, because they never block and they call back often.

    Raises:
        EngineUnavailableError: it is missing, or not safe on a port that faces unauthenticated clients.
    """
    if ctypes.sizeof(c_void_p) < ctypes.sizeof(c_uint64):
        raise EngineUnavailableError("the nghttp2 engine needs a 64-bit system")
    try:
        library = ctypes.PyDLL(FILE_NAME)
    except OSError as error:
        raise EngineUnavailableError(f"{FILE_NAME} cannot be loaded ({error})") from error
    for name, fix in _FIXES.items():
        if not hasattr(library, name):
            raise EngineUnavailableError(f"{FILE_NAME} lacks the fix for {fix}")
    for name, (result, *parameters) in _FUNCTIONS.items():
        function = getattr(library, f"nghttp2_{name}", None)
        if function is None:
            raise EngineUnavailableError(f"{FILE_NAME} lacks the function nghttp2_{name}")
        function.restype, function.argtypes = result, parameters
    return library


def read_version() -> str:
    """Return the version of the library."""
    return str(load_library().nghttp2_version(0).contents.version.decode())
