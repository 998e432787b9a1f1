# A search lists the pages about today's product first.
search:
  boost: 0.01
