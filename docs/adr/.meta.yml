# A search lists the pages for users first. The factor is so small because a match in a title counts a thousand times.
search:
  boost: 0.0001
