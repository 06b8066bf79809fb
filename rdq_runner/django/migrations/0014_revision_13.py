from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0013_revision_12"),)
    operations = (InstallSchema(13),)
