"""The web console: static pages, and a process that calls members for them with the user's session.

The process holds no secrets and no durable state. `gateway.py` calls members, `members.py` collects their status,
`history.py` keeps the last minutes of the queues that users view, and `troubles.py` decides which queues need
attention. `browser.py` handles proxies, cookies and CSRF.
"""
