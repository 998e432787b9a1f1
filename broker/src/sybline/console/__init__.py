"""The web console: static pages, and a process that calls members for them with the session of the user.

The process keeps no secret and nothing that must not be lost. `gateway.py` calls members, `members.py` puts
together what they say of themselves, `history.py` remembers the last minutes of the queues that users look at, and
`troubles.py` decides which queues need attention. `browser.py` has what concerns proxies, cookies and CSRF.
"""
