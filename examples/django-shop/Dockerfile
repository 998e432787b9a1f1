# The broker's image has Python and the package sybline. An image of your own would install sybline[celery].
FROM sybline:0.12.0
USER root
RUN pip install --no-cache-dir --disable-pip-version-check 'celery==5.7.*' 'django==6.1.*'
COPY shop /app/shop
USER 10001:10001
WORKDIR /app
ENV DJANGO_SETTINGS_MODULE=shop.settings PYTHONPATH=/app
HEALTHCHECK NONE
ENTRYPOINT ["celery", "--app=shop"]
CMD ["worker"]
